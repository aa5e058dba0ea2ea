"""The catalog of findings. Each kind of finding has its code, explanation and fix here; other packages raise it."""
