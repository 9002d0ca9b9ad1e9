# The manual as a site. .ci/docs builds it.
site_name: Conveyor
site_dir: target/site
hooks: [docs/site_hooks.py]
exclude_docs: site_hooks.py
not_in_nav: /repository/

theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.footer, content.code.copy, search.highlight]

extra_css: [site.css]
plugins: [search]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Getting started:
      - Contents: README.md
      - Overview: repository/README.md
      - platforms.md
      - operating/install.md
      - tasks/first-pipeline.md
      - tasks/run-a-job-again.md
      - repair.md
      - tasks/watch-a-folder.md
      - tasks/one-process-to-cluster.md
  - Guides:
      - tasks/README.md
      - Read and write:
          - tasks/files.md
          - tasks/logs.md
          - tasks/object-store-to-parquet.md
          - tasks/iceberg.md
          - tasks/kafka-to-postgres.md
          - tasks/hosted-kafka.md
          - tasks/copy-a-database.md
          - tasks/replace-a-slow-view.md
          - tasks/webhooks.md
          - tasks/apis.md
      - Transform:
          - tasks/sql-script.md
          - tasks/recipes.md
          - tasks/times-and-zones.md
          - tasks/nested-json.md
          - tasks/route-messages.md
          - tasks/enrich.md
          - tasks/aggregate-by-window.md
          - tasks/join-two-streams.md
      - Test and run:
          - tasks/import.md
          - tasks/test-a-pipeline.md
          - tasks/parameters.md
          - tasks/development-and-production.md
          - tasks/schedule.md
          - tasks/orchestrators.md
          - tasks/independent-sinks.md
          - tasks/change-a-running-pipeline.md
          - tasks/undo-a-bad-deploy.md
          - dashboard.md
      - Your own code:
          - python.md
          - tasks/python-function.md
          - tasks/dlt.md
          - services.md
          - wasm.md
          - connectors.md
      - Clusters:
          - operating/configure.md
          - operating/secure.md
          - operating/monitor.md
          - operating/telemetry.md
          - operating/sizing.md
          - operating/scale.md
          - operating/upgrade.md
          - operating/recover.md
          - operating/objects.md
          - operating/services.md
          - operating/containers.md
      - Kubernetes:
          - tasks/kubernetes.md
          - operating/kubernetes.md
          - operating/kubernetes-pipelines.md
      - troubleshooting.md
  - Concepts:
      - manifests.md
      - sql.md
      - changes.md
      - concepts/guarantees.md
      - concepts/rebuilds.md
      - concepts/savepoints.md
      - concepts/deletion.md
      - concepts/event-time.md
      - schemas.md
      - glossary.md
      - performance.md
      - reliability.md
      - repository/ARCHITECTURE.md
      - Decisions: adr/*.md
  - Reference:
      - Overview: reference/README.md
      - Connectors: systems/*.md
      - More connectors: reference/connectors/*.md
      - Steps: reference/steps/*.md
      - reference/objects.md
      - reference/object-stores.md
      - dialect.md
      - reference/functions.md
      - reference/errors.md
      - dead-letters.md
      - cli.md
      - limits.md
      - rest.md
      - graphql.md
      - grpc.md
      - flight.md
      - flight-sql.md
      - storage.md
      - compatibility.md
      - repository/CHANGELOG.md
      - repository/SECURITY.md
      - repository/CONTRIBUTING.md
  - Appendix:
      - upgrading.md
