"""A disk that can lose its power or fill up: an ext4 image, beside the folder on which it is mounted."""

import errno
import os
import shutil
import subprocess
from pathlib import Path

from pace import wait_until

SIZE = '256M'


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


class Disk:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.image = folder.with_suffix('.img')
        self.filler = folder / 'filler'
        folder.mkdir()
        run('mkfs.ext4', '-q', '-b', '4096', '-m', '0', '-E', 'lazy_itable_init=0,lazy_journal_init=0',
            self.image, SIZE)
        self.mount()
        shutil.chown(folder, 'postgres')

    def mount(self) -> None:
        run('mount', '-o', 'loop,commit=300', self.image, self.folder)

    def flush(self) -> None:
        run('sync', '--file-system', self.folder)

    def lose_power(self) -> None:
        """A copy of the mounted image lacks what is only in the page cache."""
        copy = self.image.with_suffix('.copy')

        def is_copied_at_rest() -> bool:
            written_at = self.image.stat().st_mtime_ns
            run('cp', '--sparse=always', self.image, copy)
            return self.image.stat().st_mtime_ns == written_at

        wait_until('the kernel writes nothing during a copy', is_copied_at_rest)
        wait_until('the killed processes have closed their files',
                   lambda: subprocess.run(['umount', self.folder], check=False).returncode == 0)
        copy.replace(self.image)
        self.mount()

    def fill(self) -> None:
        if not os.path.ismount(self.folder):
            raise RuntimeError(f'{self.folder} is not on its image')
        with self.filler.open('ab', buffering=0) as file:
            try:
                while True:
                    file.write(bytes(4096))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
