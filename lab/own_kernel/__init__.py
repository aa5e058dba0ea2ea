"""A lab node with its own kernel: User-Mode Linux with real LVM, Btrfs, NFS, a kernel log and softdog."""
