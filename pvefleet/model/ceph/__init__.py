"""Ceph's health, its faults, and whether it tolerates the stop of a node."""
