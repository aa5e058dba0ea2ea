"""The storage backends of a node with its own kernel. They run the commands of Proxmox VE's storage plugins."""
