"""Object stores on loopback."""
