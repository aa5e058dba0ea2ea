"""A node's disks, mounts and storages: ZFS, LVM, RAID and Ceph."""
