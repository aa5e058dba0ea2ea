"""Where HA places a resource: the rules that the CRM applies, and its selection of a node."""
