"""Quorum and corosync: votes, the QDevice, timers and the causes of a split."""
