"""What the interfaces show: `presenters` reads objects, and `render` formats them."""
