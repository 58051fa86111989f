package mountspec

// SplitOptions splits a list of options at the commas that are outside double quotes. It drops
// empty options.
func SplitOptions(text string) []string {
	var words []string
	start, quoted := 0, false
	for i, r := range text + "," {
		quoted = quoted != (r == '"')
		if r == ',' && !quoted {
			if i > start {
				words = append(words, text[start:i])
			}
			start = i + 1
		}
	}
	return words
}
