"""The procedures that the tasks declare."""

from fabfile import ns

PROCEDURES = {
    name: f"pvefleet.features.{reference}"
    for task in ns.task_names
    for name, reference in ns[task].traits.procedures.items()
}
"""Each class as ``module:Class``, by its name in journals."""
