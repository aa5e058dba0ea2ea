"""The emulated Proxmox VE and systemd programs that run on a lab node, and the installer that copies them there.

The rest of `lab` does not exist on a node, so these programs must not import it.
"""
