"""A small Django project that was written without idem, and then wrapped.  test_django_shop.py runs its tests."""
