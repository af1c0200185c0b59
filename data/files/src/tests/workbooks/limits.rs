//! Tests for workbooks that are built to expand, or are corrupt, in ways that no library writes.

use super::*;

const HEADER: &str = r#"<row><c t="str"><v>id</v></c><c t="str"><v>code</v></c></row>"#;

/// An uncompressed ZIP archive.
fn archive(parts: &[(&str, &str)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut directory = Vec::new();
    let wide = |number: usize| u32::try_from(number).unwrap().to_le_bytes();
    for (name, content) in parts {
        let mut checksum = flate2::Crc::new();
        checksum.update(content.as_bytes());
        let checksum = checksum.sum().to_le_bytes();
        let size = wide(content.len());
        let fields = [&[0; 10][..], &checksum, &size, &size, &wide(name.len())].concat();
        let offset = wide(bytes.len());
        directory.extend(
            [
                &b"PK\x01\x02\0\0"[..],
                &fields,
                &[0; 10],
                &offset,
                name.as_bytes(),
            ]
            .concat(),
        );
        bytes.extend([&b"PK\x03\x04"[..], &fields, name.as_bytes(), content.as_bytes()].concat());
    }
    let end = [
        &b"PK\x05\x06"[..],
        &[0; 8],
        &wide(directory.len()),
        &wide(bytes.len()),
        &[0; 2],
    ];
    let end = end.concat();
    [bytes, directory, end].concat()
}

/// A workbook with the columns `id` and `code`, these rows and merged ranges, and one shared string of 32,767 bytes.
fn book(rows: &str, merges: &str) -> Vec<u8> {
    let link = |kind: &str, target: &str| format!(r#"<r><l Id="1" Type="/{kind}" Target="{target}"/></r>"#);
    let sheet = format!(
        r#"<x:worksheet><x:dimension ref="A1:XFD1048576"/><x:sheetData>{HEADER}{rows}</x:sheetData>{merges}</x:worksheet>"#
    );
    archive(&[
        ("_rels/.rels", &link("officeDocument", "/xl/workbook.xml")),
        (
            "xl/_rels/workbook.xml.rels",
            &link("worksheet", "../xl/Sheet.xml"),
        ),
        ("xl/workbook.xml", r#"<w><sheet name="S" r:id="1"/></w>"#),
        (
            "xl/sharedStrings.xml",
            &format!("<sst><si><t>{}</t></si></sst>", "x".repeat(32_767)),
        ),
        ("xl/sheet.xml", &sheet),
    ])
}

fn error(book: &[u8]) -> String {
    let mut file = open(book, &COLUMNS, options(&[])).unwrap();
    file.next_batch().unwrap_err().message
}

fn long_cells(count: usize) -> String {
    format!("<row>{}</row>", r#"<c t="s"><v>0</v></c>"#.repeat(count))
}

#[test]
fn each_way_of_expanding_has_a_limit() {
    let merge = |range: &str| format!(r#"<mergeCell ref="{range}"/>"#);
    let cell = |content: &str| format!("<row><c>{content}</c></row>");
    let run = format!("<r><t>{}</t></r>", "x".repeat(1 << 20));
    for (rows, merges, expected) in [
        (
            long_cells(16_384),
            String::new(),
            "row 2 has more than 16777216 bytes",
        ),
        (
            cell(&format!("<v>{}</v>", "1".repeat(3 << 20))),
            String::new(),
            "more than 2097152 bytes",
        ),
        (
            cell(&format!("<is>{}</is>", run.repeat(3))),
            String::new(),
            "more than 2097152 bytes",
        ),
        (
            cell(&format!("<f a='{}'/>", "x".repeat(3 << 20))),
            String::new(),
            "more than 2097152 bytes",
        ),
        (cell(&"<a>".repeat(1_000)), String::new(), "nested too deeply"),
        (
            r#"<row><c r="XFE2"><v>1</v></c></row>"#.to_owned(),
            String::new(),
            "more than 16384 columns",
        ),
        (
            long_cells(1),
            merge("A2:A3").repeat(200),
            "merged cells of row 2 have more than",
        ),
        (long_cells(1), merge("B2:B3").repeat(40_000), "overlap in row 2"),
        (
            String::new(),
            merge("A9").repeat((1 << 20) + 1),
            "more than 1048576 merged ranges",
        ),
    ] {
        let message = error(&book(&rows, &merges));
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

#[test]
fn a_range_as_large_as_the_sheet_covers_only_its_rows() {
    let rows = r#"<row><c><v>1</v></c><c t="str"><v>a</v></c></row><row r="1048576"><c><v>2</v></c></row>"#;
    let read = batches(
        &book(rows, r#"<mergeCell ref="B2:XFD1048576"/>"#),
        &COLUMNS,
        options(&[]),
    );
    assert_eq!(rendered(&read, "id"), ["1", "2"]);
    assert_eq!(rendered(&read, "code"), ["a", "a"]);
}

#[test]
fn the_memory_estimate_covers_the_largest_row_before_and_after_unpacking() {
    let estimates = |cells: usize| {
        let mut file = open(&book(&long_cells(cells), ""), &COLUMNS, options(&[])).unwrap();
        let packed = file.memory_bytes();
        file.unpack();
        assert!(!file.is_packed());
        (packed, file.memory_bytes())
    };
    let row_bytes = 500 * 32_767;
    let (packed, wide) = estimates(500);
    let (_, narrow) = estimates(1);
    assert!(packed > row_bytes && wide > 2 * row_bytes, "{packed} {wide}");
    assert!(narrow < row_bytes / 2, "{narrow}");
}

#[test]
fn a_corrupt_sheet_is_rejected_as_a_whole() {
    let valid = book("<row><c><v>12345</v></c></row>", "");
    let mut changed = valid.clone();
    changed[valid.windows(5).position(|bytes| bytes == b"12345").unwrap()] = b'9';
    assert!(error(&changed).contains("wrong checksum"));
    let mut understated = valid.clone();
    let entry = valid
        .windows(4)
        .rposition(|bytes| bytes == b"PK\x01\x02")
        .unwrap();
    understated[entry + 24..entry + 28].copy_from_slice(&10_u32.to_le_bytes());
    assert!(error(&understated).contains("exceeds its stated size"));
    assert!(error(&book(r#"<row><c t="s"><v>1</v></c></row>"#, "")).contains("shared string 1 is missing"));
}
