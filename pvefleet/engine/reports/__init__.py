"""The reports of plans and runs."""
