//! The header, the separator, the quoting and the unit of times are inferred or refused.

use uringlog::ingest::{self, Format, Options, ParseError, Parser, SAMPLE_LINES_MAX, Spelling};

use super::{TIME, check, in_pieces, shown, with_fields};

/// Options for CSV from a text such as `quoting=none&key=id`.
fn csv(query: &str) -> Options {
    let mut options = Options::new(Format::Csv);
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        match name {
            "key" => options.key_field = Some(value.to_owned()),
            "time" => options.time_field = Some(value.to_owned()),
            _ => options.set(name, value).expect("a valid option"),
        }
    }
    options
}

/// The values without JSON's own quotes, and the errors. A quote in a cell is shown as a backtick,
/// and a backslash as a slash.
pub(super) fn read(query: &str, body: &str) -> String {
    let found = in_pieces(body.as_bytes(), &csv(query), usize::MAX);
    assert_eq!(found, in_pieces(body.as_bytes(), &csv(query), 1), "{body:?}");
    let bare = |line: &String| {
        line[line.find('{').unwrap_or(0)..]
            .replace(r"\\", "/")
            .replace("\\\"", "`")
            .replace('"', "")
    };
    found.iter().map(bare).collect()
}

#[track_caller]
pub(super) fn check_all(cases: &[(&str, &str)]) {
    let found = cases.iter().map(|(body, expected)| (body, read("", body), expected));
    let wrong = Vec::from_iter(found.filter(|case| case.1 != *case.2));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn ordinary_tables_need_no_option() {
    check_all(&[
        ("part,metal\nbolt,steel\nnut,steel", "{part:bolt,metal:steel}{part:nut,metal:steel}"),
        ("word\nword\na;b\nc\nd", "{word:word}{word:a;b}{word:c}{word:d}"),
        ("full name\nAnn Lee\n\"Ng, Bo\"", "{full name:Ann Lee}{full name:Ng, Bo}"),
        ("col1,col2\nval1,val2", "{col1:val1,col2:val2}"),
        ("id,item\n", ""),
        ("Datum;Betrag\r\n", ""),
        ("name,paid\nann,paid", "{name:ann,paid:paid}"),
        ("key,value\nname,value\nx,y", "{key:name,value:value}{key:x,value:y}"),
        ("name,25%,50%,75%\na,1,2,3", "{name:a,25%:1,50%:2,75%:3}"),
        ("id,1,2\na,5,6", "{id:a,1:5,2:6}"),
        ("a,b\nTBD,TBD\n1,2\n3,4", "{a:TBD,b:TBD}{a:1,b:2}{a:3,b:4}"),
        ("#id,age\na,old\nb,3", "{#id:a,age:old}{#id:b,age:3}"),
        ("# of parts,hue\nfew,red", "{# of parts:few,hue:red}"),
        ("tags\na;b\nc;d", "{tags:a;b}{tags:c;d}"),
        ("tags\nid;n\nc;1", "{id:c,n:1}"),
        ("a|b\n1|x\n(1 row)\n", "{a:1,b:x}"),
        (
            "a,b,n\np,x,1\nq,,2\nr,y,3\ns,z,4\nTotal,,5",
            "{a:p,b:x,n:1}{a:q,b:,n:2}{a:r,b:y,n:3}{a:s,b:z,n:4}{a:Total,b:,n:5}",
        ),
        (",part\n0,bolt\n1,nut", "{column_1:0,part:bolt}{column_1:1,part:nut}"),
        (",0,1\n0,5,6", "{column_1:0,0:5,1:6}"),
        ("a,,c\n1,2,3", "{a:1,column_2:2,c:3}"),
        ("a,b,\n1,2,3\n4,5,6", "{a:1,b:2,column_3:3}{a:4,b:5,column_3:6}"),
        ("#,part\n1,bolt", "{#:1,part:bolt}"),
        ("# x,y\n1,2\n3,4", "{# x:1,y:2}{# x:3,y:4}"),
        ("rgb,hue\n#f00,red\n#00f,blue", "{rgb:#f00,hue:red}{rgb:#00f,hue:blue}"),
        ("land,2023,2024\nDE,5,6", "{land:DE,2023:5,2024:6}"),
        ("land,2024-01-01,1/2/24\nDE,5,6", "{land:DE,2024-01-01:5,1/2/24:6}"),
        ("land,123456789\nDE,5", "{land:DE,123456789:5}"),
        ("who,age\nann,tbd\nbo,3\ncy,4", "{who:ann,age:tbd}{who:bo,age:3}{who:cy,age:4}"),
        ("name,type\nname,text\nage,int", "{name:name,type:text}{name:age,type:int}"),
        ("a;b, EUR\nx;1,5\ny;2,5", "{a:x,b, EUR:1,5}{a:y,b, EUR:2,5}"),
        ("a,b,c;d\nx;1\ny;2", "{a,b,c:x,d:1}{a,b,c:y,d:2}"),
        ("id,tags\n1,a;b;c\n2,d;e;f", "{id:1,tags:a;b;c}{id:2,tags:d;e;f}"),
        ("a,b\n1,'tis\n2,dogs'", "{a:1,b:'tis}{a:2,b:dogs'}"),
        ("a,b\n\"C:\\\",1", "{a:C:/,b:1}"),
        ("a,b,n\nx,y,1\nz,w,2\nTotal,,3", "{a:x,b:y,n:1}{a:z,b:w,n:2}{a:Total,b:,n:3}"),
        ("sha256\n67b8c2f8", "{sha256:67b8c2f8}"),
        ("n\n1\nn\n2", "{n:1}{n:2}"),
    ]);
}

#[test]
fn a_valid_table_is_read_from_its_first_line() {
    check_all(&[
        ("ann,\nbo,3", "{ann:bo,column_2:3}"),
        ("Size,Size\nw,h\n1,2", "{Size:w,Size_2:h}{Size:1,Size_2:2}"),
        ("Report,Stock\nid,count\na,3", "{Report:id,Stock:count}{Report:a,Stock:3}"),
        ("Name:,Age\nann,old\nbo,3", "{Name::ann,Age:old}{Name::bo,Age:3}"),
        ("# x,y\np,old\nq,3", "{# x:p,y:old}{# x:q,y:3}"),
        ("a,b\n1,'it''s'\n2,x", "{a:1,b:'it''s'}{a:2,b:x}"),
        ("part,mass\n,kg\na,3", "{part:,mass:kg}{part:a,mass:3}"),
        ("a,b\n-,--\nx,1", "{a:-,b:--}{a:x,b:1}"),
        (",,Hue\nDE,north,red", "{column_1:DE,column_2:north,Hue:red}"),
        (",Q1,,Q2\nid,a,b,c", "{column_1:id,Q1:a,column_3:b,Q2:c}"),
        ("Item,2019\n,\nAssets,\nCash,5", "{Item:Assets,2019:}{Item:Cash,2019:5}"),
    ]);
}

#[test]
fn numbers_name_the_columns_of_a_wide_table() {
    for body in [
        "Model,38,39,40\nRunner,13,10,15",
        "Land,2019,2020,2021\nDE,1950,2010,2044",
        "Question,1,2,3,4,5\nPrice,2,5,9,4,1",
        "Share,0.25,0.5,0.75\nNorth,1.2,2.3,3.1",
        "Host,200,404,500\nWeb,50,3,0\nMail,70,1,2",
        "Age,10,20,30\nNorth,5.5,6.1,7.2\nSouth,8.1,9.3,9.4",
        "Day,404,200\n2024-01-01,500,300",
    ] {
        let found = read("", body);
        assert_eq!(found.matches('{').count(), body.lines().count() - 1, "{body:?}: {found}");
    }
}

#[test]
fn a_title_is_skipped_above_years_and_above_a_grid_of_words() {
    for separator in [",", ";", "\t", "|"] {
        let read = |body: &str| read("", &body.replace('~', separator));
        for title in ["People\n", "people\n", "People by year~~\n"] {
            let found = read(&format!("{title}Land~2019~2020\nDE~5~6"));
            assert_eq!(found, "{Land:DE,2019:5,2020:6}", "{title:?}");
        }
        for title in ["Parts", "parts", "list of parts", "2024-03-01"] {
            let found = read(&format!("{title}\nPart~Hue\nNut~Red\nPin~Tan\nRod~Red"));
            assert_eq!(found, "{Part:Nut,Hue:Red}{Part:Pin,Hue:Tan}{Part:Rod,Hue:Red}", "{title}");
        }
    }
    assert!(read("", "tags\nred;tan\ntan;sky\nsky;red\nred;sky").starts_with("{tags:red;tan}"));
}

#[test]
fn separators_after_a_single_column_are_padding_unless_they_may_be_text() {
    check_all(&[
        ("name\nAnn,,\nBo,,", "{name:Ann}{name:Bo}"),
        ("Name\nAnn;\nBo;", "{Name:Ann}{Name:Bo}"),
        ("to\na@x.example,\nb@x.example", "{to:a@x.example}{to:b@x.example}"),
    ]);
    assert!(read("", "text\nHello,\nBye").starts_with("line 2: the row has 2"));
    assert_eq!(read("header_row=1", "text\nHello,\nBye"), "{text:Hello,}{text:Bye}");
}

#[test]
fn a_quote_that_stays_open_in_a_long_tsv_of_words_is_text() {
    let rows = "run\tverb\tfast\n".repeat(SAMPLE_LINES_MAX);
    let found = read("", &format!("word\tclass\tgloss\nsay\tverb\t\"hi\n{rows}"));
    assert!(found.starts_with("{word:say,class:verb,gloss:`hi}{word:run,"), "{found}");
}

#[test]
fn one_bad_row_does_not_let_the_lines_of_a_cell_become_the_table() {
    let found = read("", &format!("a,b\nx\ny,\"z\nname|n{}\"", "\nk|1".repeat(9)));
    assert!(found.starts_with("line 2: the row has 1") && found.contains("{a:y,b:z"), "{found}");
}

#[test]
fn lines_that_are_left_out_are_shown() {
    let body = b"Stock list\n\nTeil;Ort\nx;y\nTeil;Ort\n(1 row)\n";
    let reading = ingest::parse_each::<ParseError>(body, &csv(""), |_| Ok(())).expect("valid");
    let lines = r#"no data: line 1 "Stock list", line 5 "Teil;Ort", line 6 "(1 row)""#;
    assert!(reading.to_string().ends_with(lines), "{reading}");
}

#[test]
fn an_option_skips_the_lines_above_a_table() {
    for end in ["\n", "\r\n", "\r", "\r\r\n"] {
        let log = "#Version: \"1\n#Fields: a b\n1\t2\n3\t4\n".replace('\n', end);
        assert!(read("", &log).contains("comments=skip&header_row=none"), "{log:?}");
        assert_eq!(read("skip_lines=2&columns=a,b", &log), "{a:1,b:2}{a:3,b:4}", "{log:?}");
    }
    assert_eq!(read("header_row=1&columns=a,b,c", "x\ty\nk\t1\t2"), "{a:k,b:1,c:2}");
    let late = "x\n".repeat(300) + "a;b\n1;2";
    check(&csv("skip_lines=300"), &late, &["302 - {\"a\":\"1\""]);
    assert!(read("skip_lines=300&header_row=1", &late).contains("among the skipped lines"));
}

#[test]
fn lines_above_a_clear_header_are_skipped() {
    for separator in [",", ";", "\t"] {
        for above in [
            "Stock list\r\n\r\n",
            "Stock list\nof March\nby Ann\nin Bonn\n",
            "# from the scale\n# at 12\" height\n",
            "# made today~ by Ann\n",
            "# columns: part~size\n",
            "# a~b\n# c~d\n",
            "Stock list~\n",
            "~Stock list~~\n",
            "Report:~Stock list\nDate:~2024-03-13\n~\n",
            "\"sep=~\"\n",
            "sep=~ \n",
        ] {
            let file = format!("{above}part~size\nbolt~3\n").replace('~', separator);
            assert_eq!(read("", &file), "{part:bolt,size:3}", "{file:?}");
        }
    }
    let joined = "Stock\nid;n\na;1\nb;2\n".repeat(2);
    assert_eq!(read("", &joined), "{id:a,n:1}{id:b,n:2}".repeat(2));
    assert_eq!(read("key=a", "Stock\na;b\nx;y"), "{a:x,b:y}");
}

#[test]
fn quoting_follows_the_rows() {
    check_all(&[
        ("a\tb\n1\t\"Low\" live\n2\t\"Low\"", "{a:1,b:`Low` live}{a:2,b:`Low`}"),
        ("a\tb\n1\t\"cut\n2\tx", "{a:1,b:`cut}{a:2,b:x}"),
        ("a\tb\n1\t\"x\"\n2\t\"5\"\"\"", "{a:1,b:x}{a:2,b:5`}"),
        ("a\tb\n1\t\"x\ny\"", r"{a:1,b:x\ny}"),
        ("a\tb\r\n1\t\"x, y\"\r\n", "{a:1,b:x, y}"),
        ("\"a\"\t\"b\"\n1\t\"x\"", "{a:1,b:x}"),
        ("a,b\n1,\"say \\\"hi\\\", ok\"", "{a:1,b:say `hi`, ok}"),
        ("'a','b'\n'1','it''s'", "{a:1,b:it's}"),
        ("a,b\n1,'x, y'\n2,z", "{a:1,b:x, y}{a:2,b:z}"),
    ]);
}

#[test]
fn a_refusal_names_an_option_that_reads_the_file() {
    let mut wrong = Vec::new();
    for (body, option, start) in [
        ("1,bolt,3.50\n2,nut,4.25", "columns=a,b,c", "{a:1,b:bolt,c:3.50}{a:2"),
        ("1,bolt,3.50", "columns=a,b,c", "{a:1,b:bolt,c:3.50}"),
        ("ann,1,2\nbo,3,4", "header_row=none", "{column_1:ann"),
        ("ann,NULL\nbo,3", "header_row=none", "{column_1:ann,column_2:NULL}"),
        ("Account;123\n\na;b\nx;y", "header_row=3", "{a:x,b:y}"),
        ("3/13/2026 14:05,x\n3/13/2026 14:06,y", "header_row=none", "{column_1:3/13"),
        ("ann,a@x.example\nbo,b@y.example", "header_row=none", "{column_1:ann"),
        ("10.6.0.1\n10.142.0.2", "header_row=none", "{column_1:10.6"),
        ("u1,ann\nu2,bo", "header_row=none", "{column_1:u1"),
        ("bolt,steel\nbolt,brass\npin,steel", "header_row=none", "{column_1:bolt"),
        ("x;1,5\ny;2,5", "header_row=none", "{column_1:x,column_2:1,5}"),
        ("7,8\n1,2", "header_row=1", "{7:1,8:2}"),
        ("Stock\na;b\nc;d", "header_row=1", "{Stock:a;b}{Stock:c;d}"),
        ("price\n1,5\n2,5", "header_row=1", "{price:1,5}{price:2,5}"),
        ("stock,,\npart,metal,hue\nbolt,tin,red", "header_row=2", "{part:bolt,metal:tin"),
        ("Sales,,March,\nid,a,b,c\nx,1,2,3", "header_row=2", "{id:x,a:1,b:2,c:3}"),
        ("ann,1,2,3\nbo,4,5,6", "header_row=none", "{column_1:ann"),
        ("1,bolt,free\n2,nut,4\n3,pin,5", "header_row=none", "{column_1:1"),
        ("Parts,\nPart,Hue\nNut,Red\nPin,Tan\nRod,Red", "header_row=2", "{Part:Nut"),
        ("ann,10,20,30\nbo,15,12,40\ncy,9,8,3", "header_row=none", "{column_1:ann"),
        ("rent,1900,2050,1850\nfood,300,350,320", "header_row=none", "{column_1:rent"),
        ("ham\thi\nspam\twin\nham\tok\nham\tbye", "header_row=none", "{column_1:ham"),
        ("Report,Stock\n\nid,count\na,3", "header_row=3", "{id:a,count:3}"),
        ("id,size\na,1\nb,2\nsize,id\n3,c", "header_row=1", "{id:a,size:1}"),
        ("a,b\n-,---\nx,1", "header_row=2", "{-:x,---:1}"),
        ("a,b;c\nx,y;z", "separator=comma", "{a:x,b;c:y;z}"),
        ("a b\nx 1", "separator=space", "{a:x,b:1}"),
        ("a\tb\n1\t\"x\n2\t12\"", "quoting=none", "{a:1,b:`x}{a:2,b:12`}"),
        ("a\tb\n1\t\"Low\"", "quoting=double", "{a:1,b:Low}"),
        ("a,b\n1,'x'\n2,'y'", "quoting=single", "{a:1,b:x}{a:2,b:y}"),
    ] {
        let refusal = read("", body);
        let found = read(option, body);
        let is_named = refusal.contains("is ambiguous") && refusal.contains(option);
        if !is_named || !found.starts_with(start) || found.contains("line ") {
            wrong.push((body, refusal, found));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let flags = Options { spelling: Spelling::Flag, ..csv("") };
    assert!(in_pieces(b"1,2\n3,4", &flags, 1)[0].contains("(--header-row 1)"));
}

#[test]
fn options_override_the_sample() {
    assert_eq!(read("header_row=2&columns=x,y", "\"open\na;b\n1;2"), "{x:1,y:2}");
    assert_eq!(read("columns=a,b", "a,b\n1,2"), "{a:1,b:2}");
    assert!(read("columns=a,b", "B,A\n1,2").starts_with("line 1: the header is ambiguous"));
    assert!(read("columns=x,y", "1,2,3").contains("the list of columns has 2"));
    assert!(read("header_row=1", "a,b\n1").ends_with("give separator=CHARACTER"));
    assert!(read("header_row=1&separator=,", "a,b\n1").ends_with(": a, b"));
    for query in ["header_row=2", "header_row=9"] {
        assert!(read(query, "a,b\n\n1,2").contains("the header row is empty or beyond"));
    }
    check(&Options { declares_header: true, ..csv("") }, "7,8\n1,2", &["2 - {\"7\""]);
    let late = "x\n".repeat(300) + "a;b\n1;2";
    assert!(read("header_row=301", &late).contains("separator=comma"));
    assert_eq!(read("header_row=301&separator=;", &late), "{a:1,b:2}");
}

#[test]
fn rows_after_the_sample_are_checked_against_it() {
    let rows = "1\tx\n".repeat(SAMPLE_LINES_MAX);
    for (first, last, expected) in [
        ("x", "\"Low\"", "the quoting is ambiguous"),
        ("x", "\"a\n3\tb\"", "!line 203: the quoting is ambiguous"),
        ("x", "\"5\"\"\"", "{a:2,b:5`}"),
        ("5\"", "\"5\"\"\"", "the quoting is ambiguous"),
    ] {
        let found = read("", &format!("a\tb\n0\t{first}\n{rows}2\t{last}\n"));
        assert!(found.contains(expected), "{last}");
    }
    let comments = "# note\n".repeat(SAMPLE_LINES_MAX + 1);
    assert!(read("", &format!("{comments}a;b\n1;2")).starts_with("!line"));
}

#[test]
fn a_slow_input_is_settled_once_it_has_a_record() {
    let mut parser = Parser::new(csv(""));
    let mut found = Vec::new();
    for (line, count) in [("Stock\n", 0), ("id;n\n", 0), ("a;1\nb", 1), (";2\n", 2)] {
        let mut each = |record: super::Outcome<'_, '_>| -> Result<(), ParseError> {
            found.push(shown(record));
            Ok(())
        };
        parser.push(line.as_bytes(), &mut each).expect("valid");
        parser.settle(&mut each).expect("valid");
        assert_eq!(found.len(), count, "{found:?}");
    }
    let reading = r#"CSV, separator semicolon, quoting double, header on line 2 ("id", "n")"#;
    assert_eq!(parser.take_skipped().to_string(), r#"left out as no data: line 1 "Stock""#);
    assert_eq!(parser.reading().expect("settled").to_string(), reading);
}

#[test]
fn one_odd_record_spoils_no_other() {
    let long = format!("x,1796047200,\"{}\"", "y\n".repeat(60));
    let odd = ["x", "x,y,z,w", "x,soon,bad", "x,500000000000,1", "x,\"a\"b,1", "x;y;z;w", &long];
    for (odd, place) in odd.into_iter().flat_map(|row| [(row, 1), (row, 2), (row, 3)]) {
        let mut rows = vec!["id,t,n", "a,1796047200,1", "b,1796047201,2"];
        rows.insert(place, odd);
        let options = Options { record_bytes_max: 64, ..csv("time=t") };
        let mut times = Vec::new();
        let mut bad = Vec::new();
        let reading = ingest::parse_each::<ParseError>(
            rows.join("\n").as_bytes(),
            &options,
            |parsed_record| {
                match parsed_record {
                    Ok(record) => times.extend(record.timestamp.map(|time| time.0)),
                    Err(rejected) => bad.extend_from_slice(rejected.bytes),
                }
                Ok(())
            },
        );
        assert!(reading.expect(odd).to_string().ends_with("times in seconds since 1970"));
        assert_eq!(times, [TIME, TIME + 1_000], "{odd}");
        assert_eq!(bad, odd.as_bytes()[..odd.len().min(64)]);
    }
}

#[test]
fn a_bad_json_value_is_not_skipped_with_the_good_ones_after_it() {
    for (body, expected) in [
        (r#"{"a":0}{"a":NaN,"b":[{},{}]}{"a":2}"#, Some(2)),
        (r#"[{"a":0},{"m":"say "hi" now"},{"a":2}]"#, Some(2)),
        (r#"{"a":0}{"a":1}{"a":"#, Some(2)),
        (r#"{"a":0}{"a":1{"a":2}{"a":3}"#, None),
        (r#"[{"m":"5" disk"},{"a":2},{"m":"5" disk"}]"#, None),
    ] {
        let options = Options::new(Format::Json);
        let mut good = 0;
        let parsed = ingest::parse_each::<ParseError>(body.as_bytes(), &options, |record| {
            good += usize::from(record.is_ok());
            Ok(())
        });
        assert_eq!(parsed.ok().map(|_| good), expected, "{body}");
    }
}

#[test]
fn the_other_records_show_the_unit_of_a_time() {
    let last = |times: &str| {
        let body: String = times.split(' ').map(|time| format!("{{\"t\":{time}}}\n")).collect();
        let options = with_fields(Format::Ndjson, "", "t");
        let mut last = None;
        let parsed = ingest::parse_each::<ParseError>(body.as_bytes(), &options, |parsed_record| {
            last = parsed_record.ok().and_then(|record| record.timestamp).map(|time| time.0);
            Ok(())
        });
        parsed.map(|_| last).expect(times)
    };
    assert_eq!(last("1796047201 1796047202 1796047200000"), Some(TIME));
    assert_eq!(last("1796047201000 1796047202000 500000000"), None);
    assert_eq!(last("249999999999 248888888888 240313140500"), Some(240_313_140_500));
    assert_eq!(last("1796047201000 1796047202000 240313140500"), None);
    assert_eq!(last("1.710339999E9 1.710340001E9 1.71034E9"), Some(1_710_340_000_000));
    assert_eq!(last("1503131405 1503141406 1503151407 1503161408"), None);
    assert_eq!(last("1710131405 1710131406 1710131407 1710131408"), Some(1_710_131_408_000));
}

#[test]
fn a_doubtful_time_names_the_format_that_reads_it() {
    for (text, format) in [
        ("240313140500", "%y%m%d%H%M%S"),
        ("2403131405", "%y%m%d%H%M"),
        ("202403131405", "%Y%m%d%H%M"),
        ("240313140500000", "%y%m%d%H%M%S%f"),
        ("45364.58681", "excel"),
        ("638459355000000000", "ticks"),
        ("133548123000000000", "filetime"),
        ("3919327500", "ntp"),
        ("3/13/2024 2:05:00\u{202f}PM", "%m/%d/%Y %I:%M:%S %p"),
        ("13-03-24 14:05", "%d-%m-%y %H:%M"),
    ] {
        let error = ingest::event_time(text).expect_err(text).to_string();
        let option = format!("(time_format={})", format.replace('%', "%25").replace(' ', "+"));
        assert!(error.contains(&option), "{error}");
        assert_eq!(ingest::event_time_as(text, format).map(|time| time.0), Ok(1_710_338_700_000));
    }
    for (format, cause) in [
        ("%d/%m/%Y %H:%m", "month twice"),
        ("%Y-%M-%d", "no month"),
        ("%F %H:%S", "no minute"),
        ("%b %d %T", "no year"),
        ("%Y-%M-%d %H:%m", "month after the hour"),
        ("%F %H:%M:%s", "%S is the second"),
        ("%F %I:%M", "needs %p"),
        ("dd/MM", "a layout such as"),
    ] {
        assert!(
            ingest::time_format(format).expect_err(format).to_string().contains(cause),
            "{format}"
        );
    }
}

#[test]
fn messages_name_the_cause() {
    for (format, body, cause) in [
        (Format::Ndjson, &b"{\"x\": NaN}"[..], "no NaN"),
        (Format::Json, b"[{\n\"x\": -Infinity}]", "no NaN or Infinity"),
        (Format::Ndjson, b"{'x': 1}", "double quotes"),
        (Format::Json, b"{\"h\":2,\n{\"h\":3}\n\xff\n", "format=ndjson"),
        (Format::Csv, b"\xd0\xcf\x11\xe0\xa1\xb1", "Excel"),
    ] {
        let found = in_pieces(body, &Options::new(format), 1);
        assert!(found[0].contains(cause), "{found:?}");
    }
}

#[test]
fn given_columns_are_obeyed_whatever_the_cells_hold() {
    for (body, expected) in [
        ("ann,a|b|c", "{x:ann,y:a|b|c}"),
        ("ann;a,b,c\nbo;d,e,f", "{x:ann,y:a,b,c}{x:bo,y:d,e,f}"),
        ("ann,a\tb\tc", "{x:ann,y:a\\tb\\tc}"),
        ("pump,stalled\nfan,21.5\nmill,22", "{x:pump,y:stalled}{x:fan,y:21.5}{x:mill,y:22}"),
    ] {
        assert_eq!(read("columns=x,y", body), expected);
    }
}

#[test]
fn a_header_with_an_unnamed_index_is_no_title() {
    check_all(&[
        (",v\nnet,big\na,1\nb,2", "{column_1:net,v:big}{column_1:a,v:1}{column_1:b,v:2}"),
        ("\"\",0\nnet,big\na,1\nb,2", "{column_1:net,0:big}{column_1:a,0:1}{column_1:b,0:2}"),
        (",Stock list,\nid,part,n\n1,bolt,2", "{id:1,part:bolt,n:2}"),
        (",,Printed today\nid,part,n\n1,bolt,2", "{id:1,part:bolt,n:2}"),
        (";Stock list\n\npart;n\nbolt;2", "{part:bolt,n:2}"),
    ]);
}

#[test]
fn a_first_row_with_another_plausible_reading_gets_a_warning() {
    let warning = |query, body: &str| {
        let reading = ingest::parse_each::<ParseError>(body.as_bytes(), &csv(query), |_| Ok(()));
        let line = reading.expect("it is read").to_string();
        line.split_once("; warning: ").map(|(_, warning)| warning.to_owned())
    };
    let readings = "pump,2010\nfan,1450\nmill,900";
    assert!(warning("", readings).is_some_and(|text| text.contains("none")));
    assert_eq!(warning("header_row=1", readings), None);
    assert_eq!(warning("", "id,value\nfan,1450"), None);
    assert!(warning("columns=x,y", "a,b\n1,2").is_some_and(|text| text.contains("read as data")));
    assert_eq!(warning("columns=x,y&header_row=none", "a,b\n1,2"), None);
}

#[test]
fn the_advice_for_a_table_with_empty_cells_skips_no_rows() {
    assert!(read("", "1,,\n2,,\n3,,\n4,,\n5,,\n7,8,9\n8,9,9").contains("row with 1 is data"));
    for row in ["2026-01-01,bolt,,,5\n", "ann,bolt,,,red\n"] {
        for count in [3, 20, 300] {
            let body = format!("day,item,a,b,n,note\n{}", row.repeat(count));
            let said = read("", &body);
            assert!(said.starts_with("line 2: ") && said.contains("too many names"), "{said}");
            assert_eq!(
                read("header_row=1&columns=a,b,c,d,e", &body).matches("b:bolt").count(),
                count
            );
        }
    }
}
