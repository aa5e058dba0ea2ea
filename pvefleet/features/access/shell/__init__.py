"""Run the operator's own commands: ``cluster.exec``, ``node.ssh`` and ``guest.console``."""
