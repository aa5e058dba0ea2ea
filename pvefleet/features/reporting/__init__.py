"""What the reports of all features share: the findings about the cluster itself, their advice, and the exit code."""
