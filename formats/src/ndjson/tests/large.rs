//! Records with very long texts or very many keys.

use bytes::Bytes;
use conveyor_model::types::type_name;

use super::*;

/// Lines with one key each, out of `keys` distinct keys.
fn keyed(lines: usize, keys: usize) -> String {
    (0..lines).map(|n| format!("{{\"o\":{{\"k{}\":{n}}}}}\n", n % keys)).collect()
}

#[test]
fn a_text_that_is_most_of_its_input_is_not_copied() {
    let columns = schema(&[("t", DataType::Utf8View), ("n", DataType::Int64)]);
    let (short, long) = ("longer than a view", "ä".repeat(3 << 20));
    for (number, rows) in [("1", &[short, &long, short][..]), ("true", &[short])] {
        let input = Bytes::from(format!(
            "{{\"t\":\"{short}\"}}\n{{\"t\":\"{long}\",\"n\":{number}}}\n{{\"t\":\"{short}\"}}\n"
        ));
        let mut decoder = JSON.decoder(DecodeOptions { max_record_bytes: 8 << 20, ..all(&columns) }).unwrap();
        let found = decoder.decode(&input, 0, true).unwrap().rows;
        let texts: Vec<&str> = found.column(0).as_string_view().iter().flatten().collect();
        assert!(texts == rows);
        assert!(texts.iter().all(|text| input.as_ptr_range().contains(&text.as_ptr()) == (*text == long)));
        drop(found);
        assert!(input.is_unique(), "the decoder has let go of it");
    }
}

#[test]
fn keys_that_are_data_make_a_map_which_takes_later_ones_too() {
    let found = JSON.infer(keyed(2000, 2000).as_bytes(), false, &[]).unwrap();
    assert_eq!(type_name(found.schema.field(0).data_type()), "map<string, int64>");
    assert_eq!(found.warnings, []);
    let file = keyed(5000, 5000);
    assert_eq!(decode(&JSON, all(&found.schema), file.as_bytes(), &[]).json(), file);
}

#[test]
fn many_keys_that_repeat_stay_a_struct_in_batches_of_bounded_size() {
    let file = Bytes::from(keyed(8192, 2048));
    let found = JSON.infer(&file, true, &[]).unwrap();
    assert!(found.warnings[0].1.contains("2048 different keys"), "{:?}", found.warnings);
    let mut decoder = JSON.decoder(DecodeOptions { batch_rows: 8192, ..all(&found.schema) }).unwrap();
    let rows = decoder.decode(&file, 0, true).unwrap().rows;
    assert_eq!(rows.num_rows(), 2048);
    for (at, member) in rows.column(0).as_struct().columns().iter().enumerate() {
        assert!(member.is_valid(at) && member.null_count() == 2047, "{at}");
    }
}
