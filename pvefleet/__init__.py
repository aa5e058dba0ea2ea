"""Operate Proxmox VE clusters over SSH with their native commands. Only ``api`` and ``parsers`` are public."""
