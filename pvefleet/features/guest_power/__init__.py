"""Start and stop guests: ``guest.start``, ``shutdown``, ``stop``, ``reboot`` and ``resume``."""
