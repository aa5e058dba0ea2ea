"""Findings about a host's disks, pools, mounts, kernel log, network and services, for ``status`` to report."""
