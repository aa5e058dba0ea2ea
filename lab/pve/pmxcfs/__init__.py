"""The emulated Proxmox cluster file system: a FUSE mount at /etc/pve that is replicated through real corosync."""
