"""``node.check-boot``: predict whether a node will boot and reach the network again."""
