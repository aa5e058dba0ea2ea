"""Every copy of a guest's data: its disks, replicas, the disks of former owners, salvaged volumes and backups."""
