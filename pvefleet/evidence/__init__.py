"""Decide whether a node is down, from signs of life, its BMC and operator statements. Implements ``node.evidence``."""
