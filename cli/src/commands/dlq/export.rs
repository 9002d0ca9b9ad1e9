//! `dlq export`. A file gets its name only when it is complete.

use std::io::Write as _;
use std::path::Path;

use arrow::datatypes::{DataType, Field};
use conveyor_api::repair::ExportFormat;
use conveyor_control::letters::{Condition, LetterTable, export};
use conveyor_control::replay::corrections::Corrections;
use conveyor_model::connector::Registry;
use conveyor_model::lookup::LookupRequest;
use conveyor_model::{Error, Result};
use futures::TryStreamExt as _;

use crate::args::Format;
use crate::args::dlq::ExportArgs;
use crate::letters::{PassedOver, places_with};
use crate::{codes, output};

fn format(args: &ExportArgs) -> Result<ExportFormat> {
    let name = match (&args.format, args.dlq.output, &args.file) {
        (Some(name), ..) => name.clone(),
        (_, Format::Json | Format::Ndjson, _) => "ndjson".to_owned(),
        (.., Some(file)) => {
            file.extension().unwrap_or_default().to_string_lossy().to_lowercase().replace("jsonl", "ndjson")
        }
        _ => "csv".to_owned(),
    };
    serde_json::from_value(name.into()).map_err(|_| {
        Error::bad_input(codes::EXPORT_FILE, "the file's name does not tell its format")
            .help("give --format csv, ndjson or parquet")
    })
}

pub(crate) async fn run(args: &ExportArgs, registry: &Registry) -> Result<()> {
    let (format, passed) = (format(args)?, PassedOver::default());
    let (places, decoder) = places_with(&args.dlq, &passed, registry).await?;
    let condition = Condition::with_fields(args.filter.as_deref(), &decoder, &places).await?;
    let rows = LetterTable::open(places, condition, args.all).await?.exported(decoder).await?;
    let mut pieces = export(rows, format, args.spreadsheet)?;
    let Some(path) = &args.file else {
        while let Some(piece) = pieces.try_next().await? {
            output::raw(|out| out.write_all(&piece))?;
        }
        return passed.end();
    };
    let unwritable = |error: std::io::Error| {
        Error::bad_input(codes::EXPORT_FILE, "the export cannot be written")
            .in_split(path.display())
            .because(error)
            .help("name a file in a writable folder, or none for standard output")
    };
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(unwritable(std::io::Error::other("it is not an ordinary file")));
    }
    let mut file =
        tempfile::NamedTempFile::new_in(Path::new(".").join(path).with_file_name("")).map_err(unwritable)?;
    while let Some(piece) = pieces.try_next().await? {
        file.write_all(&piece).map_err(unwritable)?;
    }
    file.as_file().sync_all().and_then(|()| Ok(file.persist(path)?)).map_err(unwritable)?;
    passed.end()
}

/// Reads dead letters that a user has edited. The file connector reads CSV, however a spreadsheet has saved it.
pub(super) async fn read_edited(file: &Path, registry: &Registry) -> Result<Corrections> {
    let place = file.display().to_string();
    let format = file.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    let reader = registry.file_source().and_then(|(name, files)| Some((registry.lookups.get(name)?, files)));
    let (Some((lookup, files)), "csv" | "parquet") = (reader, format.as_str()) else {
        return Corrections::read(file);
    };
    let config = files.export(&place, &format);
    let mut request =
        LookupRequest { name: "corrections".into(), config, declared: Vec::new(), projection: Vec::new() };
    if format == "csv" {
        let columns = lookup.discover(&request).await?;
        request.declared = columns
            .fields()
            .iter()
            .map(|field| Field::new(field.name(), DataType::Utf8View, true).into())
            .collect();
    }
    Corrections::of_export(&lookup.load(&request).await?, &place)
}
