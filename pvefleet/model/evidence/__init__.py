"""Whether a node is down, according to the signs of life, its BMC and the operator's statements."""
