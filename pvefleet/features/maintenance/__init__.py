"""Planned work on nodes: ``node.drain``, ``undrain``, ``reboot``, ``shutdown`` and ``update``."""
