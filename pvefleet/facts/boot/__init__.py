"""What a node needs for its next boot: kernels, boot loader, NIC names and mounts."""
