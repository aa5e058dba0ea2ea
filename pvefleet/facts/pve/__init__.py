"""Proxmox VE's own services and files: pmxcfs, HA, tasks and certificates."""
