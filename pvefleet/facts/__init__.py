"""What is true on the nodes now. Each section of facts is one object in one module: name, sources and parser."""
