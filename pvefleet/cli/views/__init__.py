"""Output that the features share: tables, prompts, progress, JSON, HTML templates and translations."""
