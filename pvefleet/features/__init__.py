"""One package for each subject. A feature imports only the features below it in pyproject.toml."""
