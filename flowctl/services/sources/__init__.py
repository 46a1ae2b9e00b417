"""The code of processors outside the recipe: git sources and images."""
