"""The storage model: what each storage type is, how it names volumes, and what its operations need."""
