"""HA: its resources and managers, the rules that the CRM applies, and its selection of a node."""
