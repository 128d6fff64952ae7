"""What the JSON parsers of the releases have made of documents, and the directories with such keys."""
