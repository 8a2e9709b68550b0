//! Lines of a table that begin with `#`: comments, headers and data.

use super::inference::{check_all, read};

const INFLUX: &str = "#group,false,false,true\n#datatype,long,double,string\n#default,,,\n\
                      ,table,_value,id\n,0,20.5,north\n,0,20.7,north\n";
const INFLUX_ROWS: &str =
    "{column_1:,table:0,_value:20.5,id:north}{column_1:,table:0,_value:20.7,id:north}";
const FIRST_SKIP: &str = "header_row=1&comments=skip";
const FIRST_NONE: &str = "header_row=1&comments=none";
const NO_HEADER: &str = "comments=skip&header_row=none";

#[test]
fn wide_comments_are_left_out() {
    let second_table = INFLUX.replace("double", "long");
    for (separator, end) in [(",", "\n"), (";", "\r\n"), ("\t", "\r"), ("|", "\n")] {
        let file =
            |text: &str| format!("\u{feff}{text}").replace(',', separator).replace('\n', end);
        assert_eq!(read("", &file(INFLUX)), INFLUX_ROWS, "{separator}");
        let joined = file(&format!("{INFLUX}\n{second_table}"));
        for query in ["", "header_row=4", "comments=skip"] {
            assert_eq!(read(query, &joined), INFLUX_ROWS.repeat(2), "{separator} {query}");
        }
    }
    check_all(&[
        ("#a,b\n#c,d\nid,n\nann,1\n#c,none yet\n# note\ncy,3", "{id:ann,n:1}{id:cy,n:3}"),
        ("\"# made by a tool\",\"do not edit\"\n\"id\",\"n\"\n\"ann\",\"1\"", "{id:ann,n:1}"),
        (" # made by X, today\nid,n\nann,1\nbo,2", "{id:ann,n:1}{id:bo,n:2}"),
        ("#source: the shop,x\nname,city\nann,bonn", "{name:ann,city:bonn}"),
    ]);
    assert_eq!(read("key=name", "#made,today\nname,city\nann,bonn"), "{name:ann,city:bonn}");
    assert_eq!(read("comments=skip", "#a,\"b\nid,n\n#\"\nann,1\n#c"), "{id:ann,n:1}");
    assert_eq!(read("comments=skip&header_row=2", "#a\n#id,n\n#b,c\nann,1"), "{#id:ann,n:1}");
}

#[test]
fn a_further_table_with_other_columns_is_refused() {
    let file = format!("{INFLUX}\n#group,true,true,true\n,series,level,room\n,1,3,hall\n");
    for query in ["", "header_row=4", "comments=skip"] {
        let found = read(query, &file);
        assert!(found.starts_with(INFLUX_ROWS) && found.contains("!line 9: "), "{found}");
    }
}

#[test]
fn headers_and_data_may_begin_with_the_mark() {
    check_all(&[
        ("#id,name\n1,ann\n2,bo", "{#id:1,name:ann}{#id:2,name:bo}"),
        ("#id,name\n#1,ann\n#2,bo", "{#id:#1,name:ann}{#id:#2,name:bo}"),
        ("\"#name\",city\nann,bonn\nbo,rome", "{#name:ann,city:bonn}{#name:bo,city:rome}"),
        ("#,who\nx,ann\ny,bo\nz,cy", "{#:x,who:ann}{#:y,who:bo}{#:z,who:cy}"),
        ("# t (s),Mass (g)\n1,2", "{# t (s):1,Mass (g):2}"),
        ("# time, mass\n1,2", "{# time:1,mass:2}"),
        ("tag,n\nrust,1\n#async,2", "{tag:rust,n:1}{tag:#async,n:2}"),
        ("# hues\nrgb,n\nred,1\n#ff0000,2", "{rgb:red,n:1}{rgb:#ff0000,n:2}"),
        ("a,b\n1,2\n#N/A,3\n\"# x\",4", "{a:1,b:2}{a:#N/A,b:3}{a:# x,b:4}"),
    ]);
}

#[test]
fn a_rare_marked_row_is_neither_dropped_nor_stored_on_a_guess() {
    for (query, body, remedy) in [
        ("", "# export\nissue,title\n12,crash\n#13,hang\n14,leak", "header_row=2&comments="),
        ("header_row=2", "# export\nissue,title\n12,crash\n#13,hang\n14,leak", "comments="),
        (
            "",
            "# export\nrgb,hue\n000000,black\n#112233,navy\n999999,grey",
            "header_row=2&comments=",
        ),
        ("", "# export\nsong,n\nHello,10\n# 1 Crush,20\nHelp,30", "header_row=2&comments="),
        ("", "id,n\nann,1\n#bo,2\ncy,3", "comments="),
        ("", "id,n\nann,1\nbo,2\n#total,3", "comments="),
        ("columns=a,b", "#lat,50.7\nx,2.5", "comments="),
    ] {
        let refusal = read(query, body);
        let records = ["skip", "none"].map(|rule| {
            assert!(refusal.contains(&format!("({remedy}{rule})")), "{body:?}: {refusal}");
            let found = read(&format!("{query}&{remedy}{rule}"), body);
            assert!(!found.contains("line "), "{body:?}: {found}");
            found.matches('{').count()
        });
        assert_eq!(records[0] + 1, records[1], "{body:?}");
    }
}

#[test]
fn a_doubtful_line_is_refused_with_an_option_for_each_reading() {
    let mut wrong = Vec::new();
    for (body, readings) in [
        ("#made,today\nid,n\nann,1", [("header_row=2", "{id:ann"), ("header_row=1", "{#made:id")]),
        (
            "#who,at\nann,bonn\nbo,rome",
            [("header_row=2", "{ann:bo"), ("header_row=1", "{#who:ann")],
        ),
        ("#by,me\n#id,n\n1,2", [("header_row=2", "{#id:1"), (FIRST_SKIP, "{#by:1")]),
        ("id,n\n#3,4\n1,2", [("comments=skip", "{id:1"), ("comments=none", "{id:#3")]),
        ("id,n\n#unit,kg\nann,2", [("comments=skip", "{id:ann"), ("comments=none", "{id:#unit")]),
        ("a,b\n# so,on\nann,bonn", [("comments=skip", "{a:ann"), ("comments=none", "{a:# so")]),
        ("a,b\n#so,on\nann,bonn", [("comments=skip", "{a:ann"), ("comments=none", "{a:#so")]),
        ("#by: me,x\n1,2", [("header_row=1", "{#by: me:1"), (NO_HEADER, "{column_1:1")]),
        ("# Bonn, Germany\n1,2", [("header_row=1", "{# Bonn:1"), (NO_HEADER, "{column_1:1")]),
        ("# Station Bonn,DE\n1,2", [("header_row=1", "{# Station"), (NO_HEADER, "{column_1:1")]),
        ("#,who\nA,ann\n# by Bo, sorry\nB,bo", [(FIRST_SKIP, "{#:A"), (FIRST_NONE, "{#:A")]),
        ("#id,n\n1,2\n# new, better\n3,4", [(FIRST_SKIP, "{#id:1"), (FIRST_NONE, "{#id:1")]),
        (
            "#who,at\nann,bonn\n# by Bo, not final\nbo,rome\ncy,oslo",
            [(FIRST_SKIP, "{#who:ann,at:bonn}{#who:bo"), ("header_row=2&comments=skip", "{ann:bo")],
        ),
        (
            "#room,topic\n#rust,systems\n#go,cloud\ngeneral,chat\nrandom,fun",
            [(FIRST_NONE, "{#room:#rust"), (FIRST_SKIP, "{#room:general")],
        ),
        (
            "#separator \\x09\n#path\tconn\n#types\ttime\tstring\n1.5\tCa\n2.5\tCb\n#close\t1",
            [("comments=skip&columns=a,b", "{a:1.5"), (NO_HEADER, "{column_1:1.5")],
        ),
        ("#YY,WSPD\n#yr,m/s\n2024,5.0", [(FIRST_SKIP, "{#YY:2024"), ("header_row=2", "{#yr:2024")]),
        (
            "#path\tconn\n#fields\tts\tid\tn\n1.5\tCa\t80\n2.5\tCb\t443\n#close\t1",
            [("comments=skip&columns=a,b,c", "{a:1.5"), ("comments=skip&header_row=none", "{col")],
        ),
    ] {
        let refusal = read("", body);
        for (option, start) in readings {
            let found = read(option, body);
            if !refusal.contains(option) || !found.starts_with(start) || found.contains("line ") {
                wrong.push((body, option, refusal.clone(), found));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
