"""What the agent keeps on a node: the black box and the state of its alerts."""
