"""What the features share about guests: selectors, inventory, placement rules, and the start and stop steps.

Implements ``guest.list``. The other ``guest.*`` commands are in ``guest_power``, ``failover``, ``migration`` and
``recovery``.
"""
