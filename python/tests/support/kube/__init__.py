"""A Kubernetes control plane in private namespaces, whose pods run as local processes."""
