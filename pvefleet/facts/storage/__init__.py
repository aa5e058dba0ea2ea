"""A node's storages: ZFS, LVM, RAID and Ceph."""
