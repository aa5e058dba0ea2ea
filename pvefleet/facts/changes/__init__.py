"""The document in which a node reports its files, packages, units and mounts, and their earlier values.

These modules also run on the node, so they use only the standard library.
"""
