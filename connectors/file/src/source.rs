//! The file source connector: its settings, and schema discovery.

use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_connector_sdk::reread;
use conveyor_connector_sdk::settings::{ConnectorSettings as _, invalid};
use conveyor_connector_sdk::typed::{InputInfo, SourceCapabilities, TypedSource};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::facts::SchemaFact;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::predicate::OptionalConditions;
use conveyor_model::secret::Secrets;
use conveyor_model::source::{
    DiscoverRequest, Discovered, EarlierInput, Examined, InputListing, Pushdown, Rereader, Sampling,
    SavedRecords, Source, SourceCheckpoint, SourceContext, Survival,
};
use conveyor_model::{Batch, Error, Positions, Result};
use conveyor_objects::EnvSecrets;
use serde_json::Value;

use super::{edit, probe};
use crate::base::config::{FileFormat, OnReplace, SourceConfig};
use crate::base::overlap;
use crate::codes;
use crate::read::quarantine::Known;
use crate::read::{again, discover, input_files, replay, statistics};
use crate::watch::follow::{LogSource, has_ranges};
use crate::watch::source::FileSource;
use crate::watch::{may_be_absent, missing};

/// Reads files.
pub struct FileSourceConnector {
    secrets: Arc<dyn Secrets>,
}

impl Default for FileSourceConnector {
    fn default() -> Self {
        Self { secrets: Arc::new(EnvSecrets) }
    }
}

impl FileSourceConnector {
    async fn open_source(
        &self,
        config: SourceConfig,
        context: SourceContext,
        saved: Option<SavedRecords>,
    ) -> Result<Box<dyn Source>> {
        let (name, secrets) = (context.name.clone(), &*self.secrets);
        let opened: Result<Box<dyn Source>> = match config.follow && !has_ranges(&context, saved.as_ref()) {
            true => {
                LogSource::open(config, context, saved, secrets).await.map(|source| Box::new(source) as _)
            }
            false => {
                FileSource::open(config, context, saved, secrets).await.map(|source| Box::new(source) as _)
            }
        };
        opened.map_err(|e| e.at(name))
    }

    /// Examines all files except the skipped ones.
    async fn examine_without(
        &self,
        config: &SourceConfig,
        request: &DiscoverRequest,
        aside: &Known,
    ) -> Result<Examined> {
        let DiscoverRequest { config: settings, declared, mode, .. } = request;
        let found = discover::look(
            settings,
            config.clone(),
            &*self.secrets,
            declared,
            *mode,
            request.keeps_other_fields,
            aside,
        )
        .await;
        let mut found = found.map_err(|e| e.at(&request.name))?;
        if *mode == Mode::Job
            && let Some(sizes) = statistics::of(&found, !declared.is_empty()).await
        {
            sizes.attach(Arc::make_mut(&mut found.schema));
        }
        if *mode == Mode::Job && !found.empty.is_empty() {
            SchemaFact::EMPTY_COLUMNS.set(Arc::make_mut(&mut found.schema), &found.empty);
        }
        // Every format can compare local times, but only Parquet reads less for it.
        let has_parquet =
            found.files.iter().any(|file| matches!(file.format(&found.config), Ok(FileFormat::Parquet)));
        if *mode == Mode::Job && has_parquet {
            OptionalConditions::LocalTimes.declare(Arc::make_mut(&mut found.schema));
        }
        let outside = if request.keeps_other_fields { found.outside_of_messages()? } else { None };
        let discovered = Discovered {
            schema: found.schema,
            projection: true,
            predicate: Pushdown::Exact,
            notes: [found.notes, config.framing.notes(config.follow)].concat(),
        };
        let examined = Examined { discovered, config: found.settings, warnings: found.warnings };
        Ok(match outside {
            Some(outside) => examined.of_messages(request, outside),
            None => examined,
        })
    }
}

#[async_trait]
impl TypedSource for FileSourceConnector {
    type Settings = SourceConfig;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.files = Some(&crate::by_path::ByPath);
        abilities.finds_all_missing_input = |_| true;
    }

    fn must_keep_unplanned(&self, config: &Self::Settings) -> bool {
        !config.drop_unknown
    }

    fn may_repeat_rows(&self, config: &SourceConfig) -> bool {
        config.on_replace == OnReplace::Read
    }

    async fn discover(
        &self,
        config: &SourceConfig,
        request: &DiscoverRequest,
        restored: &Positions,
    ) -> Result<Examined> {
        if config.notifications.is_some()
            && (config.follow || config.locations(&*self.secrets)?.iter().any(|at| at.store.local))
        {
            return Err(invalid("`notifications` is for whole objects in S3")
                .help("remove it, or `follow` and all local paths"));
        }
        let aside = Known::of(restored);
        match self.examine_without(config, request, &aside).await {
            // The column may be declared for a skipped file.
            Err(e) if e.code() == codes::COLUMN_UNKNOWN && !aside.is_empty() => {
                self.examine_without(config, request, &Known::default()).await
            }
            // To the caller, a file that was read and moved away is the same as an emptied folder.
            Err(e)
                if e.code() == codes::FILE_NOT_FOUND
                    && !restored.is_empty()
                    && e.place().split.as_deref().is_some_and(may_be_absent) =>
            {
                let empty = Error::bad_input(
                    codes::NO_FILES,
                    format!("no file matches {}", config.patterns()?.join(", ")),
                );
                Err(empty.at(&request.name).help("check `path`"))
            }
            examined => examined,
        }
    }

    async fn open_read_only(&self, config: SourceConfig, context: SourceContext) -> Result<Box<dyn Source>> {
        let job = SourceContext { mode: Mode::Job, ..context.clone() };
        let is_stream = context.mode == Mode::Streaming;
        match FileSource::open(config.clone(), job, None, &*self.secrets).await {
            Ok(mut source) => {
                source.skips_unreadable = is_stream;
                Ok(Box::new(source))
            }
            // A stream waits for a location that does not exist yet.
            Err(_) if is_stream => self.open_source(config, context, None).await,
            Err(error) => Err(error.at(context.name)),
        }
    }

    async fn open(&self, config: SourceConfig, context: SourceContext) -> Result<Box<dyn Source>> {
        self.open_source(config, context, None).await
    }

    async fn open_keyed(
        &self,
        config: SourceConfig,
        context: SourceContext,
        saved: SavedRecords,
    ) -> Result<Box<dyn Source>> {
        self.open_source(config, context, Some(saved)).await
    }

    fn shares_memory(&self, config: &SourceConfig, mode: Mode) -> bool {
        mode == Mode::Streaming && !config.follow
    }

    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities { spreads_keys: true, ..SourceCapabilities::default() }
    }

    fn input(&self, config: &SourceConfig) -> InputInfo {
        InputInfo { matches_columns_by_name: !config.is_headerless(), ..InputInfo::default() }
    }

    fn reads_product(&self, config: &SourceConfig, product: &str) -> bool {
        let patterns = config.patterns().unwrap_or_default();
        let mut names =
            patterns.iter().filter_map(|path| overlap::name(config.store.endpoint.as_deref(), path));
        names.any(|pattern| overlap::covers(&pattern, product))
    }

    async fn input_listing(&self, config: SourceConfig, sampling: Sampling<'_>) -> InputListing {
        let Ok(files) = discover::files(&config, &*self.secrets, Mode::Job).await else {
            return InputListing::default();
        };
        // A web server need not say when a file has changed.
        let is_known = files.iter().all(|file| file.store.local || file.etag.is_some());
        let hash = files.iter().fold(0, |hash: u64, file| {
            fnv1a(format!(
                "{hash} {} {} {} {} {:?}",
                file.url, file.size, file.modified_us, file.node, file.etag
            ))
        });
        let version = is_known.then(|| format!("{} files, {hash:016x}", files.len()));
        InputListing::new(version, input_files::describe(&config, &files, sampling).await)
    }

    fn guesses_types(&self, config: &SourceConfig) -> bool {
        config.may_read_csv()
    }

    async fn find_missing_input(
        &self,
        config: SourceConfig,
        context: &SourceContext,
        earlier: &EarlierInput,
    ) -> Result<Option<String>> {
        missing::find(config, context, earlier, None, &*self.secrets).await
    }

    async fn find_missing_since(
        &self,
        config: SourceConfig,
        savepoint: &SourceCheckpoint,
        now: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        missing::find(config, &now.0, &now.1, Some(savepoint), &*self.secrets).await
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        edit::positions_after(before, after)
    }

    async fn test_connection(&self, config: &SourceConfig, request: &DiscoverRequest) -> Result<Probe> {
        probe::watched(config, &*self.secrets).await.map_err(|e| e.at(&request.name))?;
        Ok(Probe::of(self.examine_without(config, request, &Known::default()).await?.discovered.notes))
    }

    fn replay_decoder(
        &self,
        _: SourceConfig,
        context: &SourceContext,
        split: &str,
    ) -> Result<Box<dyn Rereader>> {
        replay::rereader(&context.config, split, reread::options(context))
    }

    async fn read_records_again(
        &self,
        context: &SourceContext,
        split: &str,
        positions: RangeInclusive<u64>,
        unchanged_since_us: i64,
        take: &mut (dyn FnMut(Batch) + Send),
    ) -> Result<()> {
        let config = SourceConfig::from_config(&context.config)?;
        match again::unchanged_file(&config, split, unchanged_since_us, &*self.secrets).await? {
            Some(file) => again::read(&config, context, file, positions, take).await,
            None => Ok(()),
        }
    }
}
