"""The commands for node certificates and ACME: ``cluster.certs``, ``cluster.cert-*`` and ``cluster.acme-*``."""
