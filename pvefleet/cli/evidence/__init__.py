"""Collect the evidence that a node is down: probes, its BMC, and the operator's statements."""
