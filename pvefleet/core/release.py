"""The version of pvefleet."""

VERSION = "0.6.0"
