"""Create a cluster and change its members: preflight checks, join, removal, reset and the QDevice."""
