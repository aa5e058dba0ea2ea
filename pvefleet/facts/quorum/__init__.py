"""Corosync and the QNetd server: state, membership history, and probes for splits and joins."""
