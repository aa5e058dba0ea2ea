"""The version of pvefleet."""

VERSION = "0.5.0.dev0"
