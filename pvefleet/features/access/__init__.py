"""Set up and use access to the nodes: discovery, host keys, emergency logins and remote commands."""
