"""The node-local agent: ``node.install``, the single file, the timer, the black box and the alert commands."""
