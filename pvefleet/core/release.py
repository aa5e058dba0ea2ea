"""Which pvefleet this is."""

VERSION = "0.2.0.dev0"
