"""Proxmox VE's own services and files: pmxcfs, HA and the logins between nodes."""
