"""The version of pvefleet."""

VERSION = "0.4.0.dev0"
