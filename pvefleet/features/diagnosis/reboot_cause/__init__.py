"""``node.why``: determine why a node rebooted, crashed or was fenced."""
