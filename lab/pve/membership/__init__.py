"""The parts of the emulated `pvecm` that change cluster membership: create, join, node removal and QDevice setup."""
