"""The version of pvefleet."""

VERSION = "0.7.0.dev0"
