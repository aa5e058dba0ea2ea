"""The reports of plans and runs, and checks of what runs leave on the nodes."""
