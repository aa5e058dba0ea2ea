"""Every in-memory fault."""

from tests.advice import cluster_faults, guest_faults
from tests.advice.injection import Fault

# The faults of guests come first, because they are injected with commands that need a healthy cluster.
FAULTS = [
    value for module in (guest_faults, cluster_faults) for value in vars(module).values() if isinstance(value, Fault)
]
