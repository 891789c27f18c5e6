"""PGHOST, PGPORT, PGUSER and PGPASSWORD name the server and the role."""

import os
import secrets

SECRET_KEY = secrets.token_hex()    # nothing here is signed
ALLOWED_HOSTS = ['localhost', '127.0.0.1']
INSTALLED_APPS = ['courses']
ROOT_URLCONF = 'courses.views'
DATA_UPLOAD_MAX_MEMORY_SIZE = 64 * 1024
DATABASES = {
    alias: {'ENGINE': 'django.db.backends.postgresql', 'NAME': name, 'TEST': {'TEMPLATE': 'courses_template'}}
    for alias, name in [('default', 'courses_payments'), ('enrollment', 'courses_enrollment')]
}
DATABASE_ROUTERS = ['courses.router.Router']
LOGGING = {'version': 1, 'disable_existing_loggers': False,
           'handlers': {'stderr': {'class': 'logging.StreamHandler'}}, 'root': {'handlers': ['stderr']}}

BANK_URL = os.environ.get('BANK_URL', 'http://127.0.0.1:8001')
BANK_DEDUP_HOURS = int(os.environ.get('BANK_DEDUP_HOURS', '24'))    # 0: the bank remembers no keys
IDEM_NAMESPACE = os.environ['IDEM_NAMESPACE']   # no default, so that no two environments share their call keys
