"""The engine that runs every change: procedures and steps, plans, journals, leases, resume and undo."""
