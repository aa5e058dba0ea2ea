"""The emulated HA stack: `ha-manager`, the CRM and LRM daemons, and watchdog-mux."""
