"""The SSH transports. No other package knows paramiko or how the ``ssh`` program logs in."""
