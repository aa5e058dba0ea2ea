"""Stale guest locks: their kinds, their findings and their removal."""
