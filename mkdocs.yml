# The manual's site, which `make docs` builds. It loads nothing from the network.
site_name: Covey
site_dir: target/docs/site
strict: true
use_directory_urls: false
hooks: [tools/site/hooks.py]

# The pages in docs/ itself only point to their successors, and the site has redirects instead.
exclude_docs: |
  /*.md
  !/README.md
  /redirects.txt

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, navigation.indexes, navigation.tabs, navigation.top, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: teal}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: teal}

extra_css: [site.css]

markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  # The same anchors as on GitHub.
  - toc:
      permalink: true
      toc_depth: 4
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search
  - redirects
  - mkdocstrings:
      handlers:
        python:
          paths: [python/src]
          options:
            allow_inspection: false
            extensions: [tools/site/client_methods.py]
            filters: ["!^_", "!^wire$"]
            heading_level: 3
            inherited_members: true
            line_length: 88
            members_order: alphabetical
            merge_init_into_class: true
            separate_signature: true
            show_bases: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true

nav:
  - Overview: README.md
  - Getting started:
      - getting-started/installation.md
      - getting-started/python-tutorial.md
      - getting-started/quickstart.md
      - getting-started/three-node-cluster.md
      - getting-started/demo.md
      - getting-started/comparison.md
  - Concepts:
      - concepts/data-model.md
      - concepts/point-in-time-correctness.md
      - concepts/window-aggregates.md
      - concepts/models-and-deployments.md
      - concepts/consistency.md
      - concepts/replication.md
      - concepts/glossary.md
  - Guides:
      - Ingestion:
          - guides/ingest-files.md
          - guides/delta-and-iceberg.md
          - guides/ingest-kafka.md
          - guides/databases.md
          - guides/streams.md
          - guides/backfill.md
      - Features:
          - guides/expressions.md
          - guides/feature-cookbook.md
          - guides/read-features.md
          - guides/vectors.md
          - guides/change-features.md
      - Training:
          - guides/training-sets.md
          - guides/train.md
          - guides/forecasting.md
          - guides/custom-jobs.md
          - guides/retraining-pipelines.md
      - Models:
          - guides/import-models.md
          - guides/promote-models.md
      - Serving:
          - guides/serve.md
          - guides/decisions.md
          - guides/replay.md
          - guides/recommendations.md
          - guides/batch-prediction.md
          - guides/rollouts.md
      - Monitoring:
          - guides/drift-monitoring.md
          - guides/model-quality.md
  - Integrations:
      - integrations/feast.md
      - integrations/mlflow.md
      - integrations/triton-kserve.md
      - integrations/arrow-flight.md
      - integrations/spark.md
  - Operations:
      - Deploy:
          - operations/deploy.md
          - operations/kubernetes.md
          - operations/kubernetes-runbooks.md
          - operations/sizing.md
          - operations/production-checklist.md
      - Maintain:
          - operations/high-availability.md
          - operations/scaling.md
          - operations/overload.md
          - operations/upgrades.md
          - operations/disk-space.md
      - Observe:
          - operations/monitoring.md
          - operations/alerting.md
          - operations/web-ui.md
          - operations/cost.md
      - Recover:
          - operations/troubleshooting.md
          - operations/backup.md
          - operations/restore.md
          - operations/quorum-loss.md
  - Security:
      - security/setup.md
      - security/authentication.md
      - security/single-sign-on.md
      - security/rbac.md
      - security/projects.md
      - security/owners.md
      - security/audit-log.md
      - security/pii.md
      - security/encryption-at-rest.md
      - security/data-residency.md
      - security/data-erasure.md
  - Reference:
      - Interfaces:
          - reference/python.md
          - reference/python-api.md
          - reference/cli.md
          - reference/configuration.md
          - reference/helm-values.md
          - reference/api.md
          - reference/rpcs.md
          - reference/metrics.md
          - reference/errors.md
      - YAML definitions:
          - reference/yaml/README.md
          - reference/yaml/alert-rule.md
          - reference/yaml/batch-prediction.md
          - reference/yaml/dataset.md
          - reference/yaml/deployment.md
          - reference/yaml/entity.md
          - reference/yaml/feature-service.md
          - reference/yaml/feature-view.md
          - reference/yaml/job.md
          - reference/yaml/model.md
          - reference/yaml/monitor.md
          - reference/yaml/namespace.md
          - reference/yaml/pipeline.md
          - reference/yaml/project.md
          - reference/yaml/role.md
          - reference/yaml/source.md
          - reference/yaml/training.md
      - Ingestion:
          - reference/ingestion.md
          - reference/file-formats.md
          - reference/tables-and-object-stores.md
          - reference/kafka.md
          - reference/databases.md
      - Features:
          - reference/expressions.md
          - reference/sql-functions.md
          - reference/vectors.md
          - reference/feature-changes.md
      - Models:
          - reference/training-sets.md
          - reference/training.md
          - reference/model-import.md
          - reference/approvals.md
      - Serving:
          - reference/deployments.md
          - reference/decisions.md
          - reference/replay.md
          - reference/retrieval.md
          - reference/rollouts.md
      - Monitoring:
          - reference/drift.md
          - reference/model-quality.md
      - Limits:
          - reference/limitations.md
          - reference/limits.md
          - reference/compatibility.md
  - Benchmarks:
      - benchmarks/method.md
      - benchmarks/features.md
      - benchmarks/ingestion.md
      - benchmarks/training.md
      - benchmarks/serving.md
      - benchmarks/model-import.md
      - benchmarks/monitoring.md
      - benchmarks/cluster.md
  - Changelog:
      - repository/CHANGELOG.md
      - repository/changelogs/0.5.md
      - repository/changelogs/0.4.md
      - repository/changelogs/0.3.md
      - repository/changelogs/0.2.md
      - repository/changelogs/0.1.md
  - Internals:
      - repository/ARCHITECTURE.md
      - internals/storage-formats.md
      - internals/failure-handling.md
      - internals/python-package.md
      - internals/testing.md
      - repository/CONTRIBUTING.md
      - repository/cluster/README.md
      - repository/tools/sim/README.md
      - repository/jepsen-tests/README.md
      - Design:
          - internals/design/README.md
          - internals/design/consensus.md
          - internals/design/placement.md
          - internals/design/storage.md
          - internals/design/recovery.md
          - internals/design/feature-store.md
          - internals/design/ingestion.md
          - internals/design/online-reads.md
          - internals/design/training.md
          - internals/design/serving.md
          - internals/design/monitoring.md
          - internals/design/model-comparison.md
          - internals/design/security.md
          - internals/design/privacy.md
          - internals/design/apis.md
          - internals/design/build.md
