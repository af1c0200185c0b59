"""The noninterference test: what a restricted role observes does not depend on the data that it may not read.

`runner` builds two clusters from `data`, which differ only in their secrets. Each `actor` runs the
`workload` in both, and `observation` turns the responses into values that must be equal. `variable` lists the
fields that may differ. `projects` and `generated` store the secrets. To cover a new RPC, call it in
`workload`.
"""
