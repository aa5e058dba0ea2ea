"""Single nodes: health, load, SSH trust, and their relation to the cluster."""
