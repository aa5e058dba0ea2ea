"""Building blocks of procedures: gates, lanes, the start and stop steps, and verification."""
