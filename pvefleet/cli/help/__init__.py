"""The commands ``emergency`` and ``explain``, and the views of help and completion."""
