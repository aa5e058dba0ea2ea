"""The reports on the whole cluster: ``cluster.status``, ``check``, ``nodes``, ``links``, ``compare`` and ``list``."""
