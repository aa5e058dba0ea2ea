"""The version of pvefleet."""

VERSION = "0.3.0.dev0"
