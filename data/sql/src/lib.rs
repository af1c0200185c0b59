//! Reads and writes databases through ADBC drivers.
