"""The boot image of the storage VMs: Debian's kernel, OpenZFS and a small root file system."""
