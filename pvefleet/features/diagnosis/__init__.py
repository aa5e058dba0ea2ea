"""Find faults below the cluster layer: in a host's health, its next boot, its last reboot and its logs."""
