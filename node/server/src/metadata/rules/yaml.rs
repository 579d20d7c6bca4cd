//! Parses the YAML of rule groups within the limits of a rule file and the memory budget.

use grapevine_base::runtime::budget;
use grapevine_pipeline::yaml::load::{Size, load};
use grapevine_pipeline::yaml::{Node, Problem};

/// The maximum number of nodes, with aliases expanded. It is a hundred times the size of a large group.
const NODES_MAX: usize = 200_000;
/// The memory that the trees of one file may take, besides four times the length of the file.
const TREE_BYTES_MAX: usize = 24 << 20;

/// The memory that is left for the trees of one file, including the files that are embedded in it.
#[derive(Debug)]
pub(super) struct Allowance {
    bytes: usize,
}

impl Allowance {
    pub(super) fn for_file(text: &str) -> Self {
        Allowance { bytes: TREE_BYTES_MAX + 4 * text.len() }
    }

    /// Also charges the request that is running, if there is one: twice, since rules are copied out of the tree.
    fn spend(&mut self, bytes: usize) -> bool {
        let left = self.bytes.checked_sub(bytes).filter(|_| budget::hold(2 * bytes).is_ok());
        // After one failure everything fails, so that a caller that skips an invalid file cannot hide it.
        self.bytes = left.unwrap_or(0);
        left.is_some()
    }
}

/// The memory that the parser takes for a text besides the tree: a scalar may be as long as the text, in a string that grows.
pub(crate) fn parser_bytes(text: &str) -> usize {
    3 * text.len()
}

/// Parses a text with one document. An empty text is null.
pub(super) fn read(text: &str) -> Result<Node, Problem> {
    grapevine_pipeline::yaml::only_document(read_all(text, &mut Allowance::for_file(text))?)
}

/// Parses all documents of a text, which may share its allowance with others.
pub(super) fn read_all(text: &str, allowance: &mut Allowance) -> Result<Vec<Node>, Problem> {
    let mut nodes = 0;

    load(text, &mut |size: Size| {
        nodes += size.nodes;
        if nodes <= NODES_MAX && allowance.spend(size.bytes) {
            return Ok(());
        }

        Err(format!(
            "the YAML is too large with its aliases expanded: it has more than {NODES_MAX} values, or needs too much memory"
        ))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use grapevine_pipeline::yaml::Content;

    use super::read;

    #[test]
    fn an_empty_text_is_null_and_a_second_document_is_an_error() {
        assert_eq!(read("# nothing\n").unwrap().content, Content::Null);
        assert!(read("a\n---\nb\n").unwrap_err().message.contains("a second YAML document"));
    }

    #[test]
    fn invalid_or_oversized_documents_are_rejected() {
        let bomb = |levels: usize| {
            let level = |n: usize| format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 10].join(","));
            format!("a0: &a0 [x]\n{}", (1..levels).map(level).collect::<String>())
        };
        read(&bomb(4)).unwrap();
        for yaml in [
            bomb(9),
            "[".repeat(100),
            "a: 1\na: 2".into(),
            "[a]: 1".into(),
            "a: *nobody".into(),
            "a: 'b".into(),
            "a: b: c".into(),
            "\tb: c\n  d: e: f".into(),
        ] {
            assert!(read(&yaml).is_err(), "{}", &yaml[..yaml.len().min(40)]);
        }
    }

    #[test]
    fn aliases_count_toward_the_size_and_depth_limits() {
        let aliases =
            |count| format!("x: &a {}\ny: [{}]\n", "x".repeat(200_000), vec!["*a"; count].join(","));
        read(&aliases(20)).unwrap();
        assert!(read(&aliases(200)).unwrap_err().message.contains("too large"));
        let deeper = |n: usize| format!("a{n}: &a{n} [[[[*a{}]]]]\n", n - 1);
        let chain = format!("a0: &a0 x\n{}", (1..20).map(deeper).collect::<String>());
        assert!(read(&chain).unwrap_err().message.contains("nested deeper"));
    }

    #[test]
    fn a_map_with_many_keys_is_parsed_completely() {
        let names: String = (0..30_000).map(|n| format!("  k{n}: 1\n")).collect();
        let labels = read(&format!("<<:\n{names}k0: 2\n")).unwrap().labels().unwrap();
        assert_eq!((labels.len(), labels["k0"].as_str()), (30_000, "2"));
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_text_never_panics(text in r#"[-:&*\[\]{}'"|>#,a0 \n!?%@]{0,60}"#) {
            let _ = read(&text);
        }
    }
}
